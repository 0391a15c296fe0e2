"""Tests of the client's connections: choosing and dialling servers, pings, and sending requests."""
