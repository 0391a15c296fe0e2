"""The past of znodes, read from the folder of `coord backup --follow`."""
