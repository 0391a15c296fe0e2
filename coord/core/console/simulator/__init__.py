"""The simulator: runs the real consensus code on a simulated network, and animates its messages.

It is a page of the console. `python -m coord.core.console.site` also writes it as a static site.
Both serve this folder's scripts beside the console's, so their URLs lack the folder's name.
"""
