"""What all holds share: waiting in a queue, holding, and cleaning up. Begin with `acquiring`."""
