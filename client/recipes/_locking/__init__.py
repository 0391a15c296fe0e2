"""What locks, elections, semaphores and leases share: acquiring, holding and cleaning up."""
