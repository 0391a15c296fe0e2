"""What the operating system provides: clocks, Unix calls, DNS, TCP states, certificate files."""
