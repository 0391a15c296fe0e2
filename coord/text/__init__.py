"""Text that people write or read: text files, durations, file names, and diffs."""
