"""Text that people write or read: text files, durations, times, file names, and diffs."""
