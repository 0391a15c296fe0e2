"""Tests of the commands that move data: backup, restore, rescue, export and migrate."""
