"""The simulator: runs the real consensus code on a simulated network, and animates its messages.

It is a page of the console, which serves this folder's scripts beside its own. So their URLs lack
the folder's name.
"""
