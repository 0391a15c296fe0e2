"""The driver for PostgreSQL 15 and later. `rules.lineage` makes its decisions.

driver     the steps
following  connects a standby to the primary, if its lineage allows that
rewinding  discards what the primary lacks
flaws      which of a server's settings would break a promise
copy       reads and changes the server on this host, by SQL
source     the words of `primary_conninfo`, and the names under which voters acknowledge
facts      what a server tells of itself
server     starts and stops the server's processes, and runs PostgreSQL's programs
folder     the files in and beside the data folder
debian     finds a server's folder, programs and unit
link       sends statements with libpq, and can be cancelled
polling    waits for a server
"""
