"""Tests of reads and writes: single operations, transactions, and exactly-once updates."""
