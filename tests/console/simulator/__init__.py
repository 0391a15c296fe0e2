"""Tests of the console's simulator, which animates elections and writes in the browser."""
