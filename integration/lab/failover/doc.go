// Package failover runs databases that replicate and fail over by themselves on three managers, while a client on each host writes.
// One test runs the guide "Highly available PostgreSQL" with the files of its example. Another one runs Redis with Sentinel.
// A benchmark reports how long the writes to PostgreSQL pause.
//
// It needs the build tag lab, and the programs that "make test-long-failover" installs. Each event is a subtest that begins and
// ends with a complete database, so "-run PostgreSQL/drain" selects events.
package failover
