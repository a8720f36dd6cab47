package backupspec

import (
	"maps"
	"slices"
)

// InUse describes the pinned volumes of the swarm that reads a repository.
type InUse struct {
	Data Data
	// Origins has the ids of the backups from which that data was restored, by the name of the volume.
	Origins map[string]string
	// IsSaved is true if the swarm has a job that saves to this repository. A swarm without one can be a staging system, which
	// restores the newest backup of production again and again.
	IsSaved bool
}

// Has reports whether b has the data of all pinned volumes, or is the origin of those whose data it lacks.
func (u InUse) Has(b Backup) bool {
	for volume, data := range u.Data {
		if b.Data[volume] != data && (!u.IsSaved || b.ID != u.Origins[volume]) {
			return false
		}
	}
	return len(u.Data) > 0
}

// Candidates returns the backups that an operator can mean by "the latest", the newest first. With more than one, the operator
// must choose. backups has the oldest one first.
//
// The last backup of the data in use is the only candidate unless other data was saved later. That can be the data of a drill, but it
// is the real data if the swarm was restored from an old backup. If the data in use has no backup, each swarm has a candidate.
func Candidates(backups []Backup, inUse InUse) (found []Backup) {
	own := lastIndex(backups, inUse.Has)
	if own < 0 && inUse.IsSaved && len(inUse.Data) > 0 { // its node has had version 0.3.0 until now
		own = lastIndex(backups, func(b Backup) bool { return len(b.Data) == 0 })
	}
	if own < 0 {
		for _, group := range BySwarm(backups) {
			found = append(found, group[len(group)-1])
		}
		return found
	}
	for _, b := range slices.Backward(backups[own+1:]) {
		if !slices.ContainsFunc(found, func(later Backup) bool { return maps.Equal(later.Data, b.Data) }) {
			found = append(found, b)
		}
	}
	return append(found, backups[own])
}

func lastIndex(backups []Backup, matches func(Backup) bool) int {
	for i, b := range slices.Backward(backups) {
		if matches(b) {
			return i
		}
	}
	return -1
}
