package backupspec

import (
	"maps"
	"slices"
)

// Several swarms can save to one repository: production, a recovery drill, and lost hosts that have returned. They all have the same
// job, so only two ids in each backup tell them apart. The restore of a swarm changes the id of its history, and the restore of a
// volume changes the id of its data. A swarm that changes only one of the two is still the same swarm.

// Data has the ids of the data of volumes, by the name of the volume. A move keeps the id.
type Data map[string]string

// ids returns the ids that b records.
func (b Backup) ids() []string {
	ids := slices.Collect(maps.Values(b.Data))
	if b.History != "" {
		ids = append(ids, b.History)
	}
	return ids
}

// BySwarm groups the backups by the swarm that has made them. backups and each group have the oldest backup first, and the group with
// the last backup is the first one. A backup without ids belongs to the swarm of the next backup with ids, or else of the previous one.
func BySwarm(backups []Backup) (groups [][]Backup) {
	linked := linkedIDs{}
	var current string
	for _, b := range backups {
		for i, x := range b.ids() {
			if i > 0 {
				linked.link(x, current)
			}
			current = x
		}
	}
	places := map[string]int{} // in groups
	for _, b := range slices.Backward(backups) {
		if ids := b.ids(); len(ids) > 0 {
			current = ids[0]
		}
		swarm := linked.root(current)
		if _, isKnown := places[swarm]; !isKnown {
			places[swarm], groups = len(groups), append(groups, nil)
		}
		groups[places[swarm]] = append(groups[places[swarm]], b)
	}
	for _, group := range groups {
		slices.Reverse(group)
	}
	return groups
}

// linkedIDs is a union-find structure. An id leads to another one of the same swarm, unless it is the root.
type linkedIDs map[string]string

func (l linkedIDs) root(x string) string {
	for l[x] != "" {
		x = l[x]
	}
	return x
}

func (l linkedIDs) link(a, b string) {
	if a, b = l.root(a), l.root(b); a != b {
		l[a] = b
	}
}

// Previous returns the last backup of the swarm that makes the backup next. If that swarm has none, as after the loss of all hosts,
// it returns the last of all backups, or the zero value.
func Previous(backups []Backup, next Backup) Backup {
	all := append(slices.Clone(backups), next)
	if own := BySwarm(all)[0]; len(own) > 1 {
		all = own
	}
	if len(all) == 1 {
		return Backup{}
	}
	return all[len(all)-2]
}
