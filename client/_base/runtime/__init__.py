"""How the client's tasks start and wait, how it polls sockets, and when a session may expire."""
