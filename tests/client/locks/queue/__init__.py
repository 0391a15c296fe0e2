"""Tests of the queue of contenders on which the locks, elections and semaphores are built."""
