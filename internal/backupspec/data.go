package backupspec

import "slices"

// Data has the ids of the data of volumes, by the name of the volume. A restore creates data with a new id, and a move keeps the id.
// So the id tells the backups of production from those of a recovery drill, or of a lost host that has returned.
type Data map[string]string

// IsOf reports whether b has some of the data, and no other data in its place. If either side lacks ids, the result is true.
func (b Backup) IsOf(data Data) bool {
	shared := len(b.Data) == 0 || len(data) == 0
	for volume, x := range data {
		if saved, has := b.Data[volume]; has {
			if saved != x {
				return false
			}
			shared = true
		}
	}
	return shared
}

// Latest returns the last backup of the data. If the data has none, as after a restore, it returns the last of all backups, or
// the zero value. backups has the oldest one first.
func Latest(backups []Backup, data Data) (latest Backup) {
	if own := backupsOf(backups, data); len(own) > 0 {
		backups = own
	}
	if len(backups) > 0 {
		latest = backups[len(backups)-1]
	}
	return latest
}

func backupsOf(backups []Backup, data Data) []Backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return !b.IsOf(data) })
}

// A Pinned is the data that a swarm uses under the name of a volume.
type Pinned struct {
	// Data is its id, and Origin the id of the backup from which it was restored, or "".
	Data, Origin string
}

// Candidates returns the backups that an operator can mean by "the latest", the newest first. With more than one, the operator
// must choose. backups has the oldest one first. inUse has the volumes that the swarm saves to this repository, by name.
//
// The last backup of the data in use is the only candidate if no other data was saved later. Such other data can be that of a drill,
// but it is the real data if the swarm was restored from an old backup. If the data in use has no backup, each data that was saved
// on the recent days has a candidate.
func Candidates(backups []Backup, inUse map[string]Pinned) (found []Backup) {
	for i, b := range slices.Backward(backups) {
		if !b.Holds(inUse) {
			continue
		}
		if i < len(backups)-1 {
			found = append(found, backups[len(backups)-1])
		}
		return append(found, b)
	}
	days := dayCounter{}
	for _, b := range slices.Backward(backups) {
		isListed := slices.ContainsFunc(found, func(later Backup) bool { return b.IsOf(later.Data) })
		if days.age(b.date()) <= RecentDays && !isListed {
			found = append(found, b)
		}
	}
	return found
}

// Holds reports whether b can be a backup of all volumes in inUse, or their origin. It is false if inUse is empty.
func (b Backup) Holds(inUse map[string]Pinned) bool {
	for volume, pinned := range inUse {
		if saved := b.Data[volume]; saved != "" && saved != pinned.Data && b.ID != pinned.Origin {
			return false
		}
	}
	return len(inUse) > 0
}
