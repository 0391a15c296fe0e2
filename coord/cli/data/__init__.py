"""`coord backup`, `restore`, `rescue`, `import`, `export` and `migrate`: move whole trees."""
