"""The reply to an applied write reaches its own connection, and no other."""


def test_a_write_is_applied_whose_connection_is_gone_and_its_reply_dropped(served, client, other):
    client.create("/a")
    served.clients.closed(client.connection)
    served.commit()
    assert served.clients.origin.pending_bytes == 0
    other.exists("/a")
    assert other.replies()[0][1] == 0


def test_a_write_under_an_older_attachment_cuts_its_connection(served, client):
    client.create("/late")
    origin = served.clients.origin
    served.replies.write_applied(origin.replica, origin.start, origin.first_pending, 9, -118, b"")
    assert (client.is_cut, client.xids()) == (True, [])


def test_writes_of_an_earlier_process_of_this_replica_answer_nobody(served, client):
    client.create("/a")
    origin = served.clients.origin
    served.replies.write_applied(origin.replica, origin.start - 1, origin.first_pending, 9, 0, b"")
    assert (client.xids(), len(origin.pending)) == ([], 1)
