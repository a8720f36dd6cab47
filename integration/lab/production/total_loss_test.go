//go:build lab

package production

// loseAllHosts restores the application on a new host. The backup of the swarm can be older than other faults, and so know
// only earlier data. The test therefore chooses the last backup of the volume, which has every confirmed row.
func (s *swarm) loseAllHosts() {
	s.do("ctl volume backup create shop_data")
	latest := s.do("ctl volume backup ls -q shop_data | tail -1")
	for _, host := range s.nodes {
		s.check(s.Hosts[host].Unplug(), s.Hosts[host].Kill())
	}
	s.admin, s.nodes = lastResort, []string{lastResort}
	s.install(s.admin)
	s.copyTo(s.admin, "swarm.key", s.Hosts[desk].MachinePath("/tmp/swarm.key"))
	s.downloadSwarmBackup()
	s.copyTo(s.admin, "swarm.backup", s.Hosts[desk].MachinePath(folder+"/swarm.backup"))
	s.typedFrom(allHostsLostPage, s.admin, "## 4. Restore the swarm", s.advertise(s.admin, "swarm restore"))
	s.typedFrom(allHostsLostPage, s.admin, "### Resume the backups of the swarm")
	s.prints(recoveryLimit, "ctl node ls | grep -c Down", "3\n")
	former := s.do("ctl volume ls | grep -w shop_data | grep -o 'dev0.' | head -1")
	down := s.do("ctl node ls | grep Down | grep -o 'dev0.' | xargs")
	s.typedFrom(allHostsLostPage, s.admin, "### Pinned volumes", "ctl volume restore=yes | ctl volume restore --backup "+latest,
		"off dev02=off "+former, "dev01 dev02 dev03="+down)

	s.client.during(s.Ctx, func() { s.awaitOrders() })
	if lost, err := s.client.takeLost(); len(lost) > 0 || err != nil {
		s.Errorf("after the loss of all hosts, %d saved rows are missing: %v", len(lost), err)
	}
	s.admitOwnContainers(s.admin)
	s.do("ctl service update -q --force proxy_renew") // the job needs no change
	s.do("ctl volume backup create shop_data")
}
