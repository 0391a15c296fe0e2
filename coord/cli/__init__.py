"""The command line. `main` lists the commands, and each folder holds a group of them."""
