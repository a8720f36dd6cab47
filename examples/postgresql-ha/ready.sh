# A member is available if it is the primary, or a standby that receives the primary's changes and has caught up.
patroni_says() {
	curl --fail --silent --max-time 4 --output /dev/null --cacert /run/identity/ca.crt "https://$(hostname):8008/$1"
}
receives_changes() {
	/usr/lib/postgresql/17/bin/psql -h /tmp -Atc 'SELECT status FROM pg_stat_wal_receiver WHERE latest_end_lsn IS NOT NULL' | grep -q streaming
}

patroni_says primary && exit 0
patroni_says 'replica?lag=16MB' || { echo 'PostgreSQL does not run, or lags by more than 16 MB'; exit 1; }
receives_changes || { echo 'the standby is not connected to a primary'; exit 1; }
