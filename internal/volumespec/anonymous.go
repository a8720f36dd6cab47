package volumespec

const (
	// MaxDeletions is the number of its last deletions of written data that a node reports. If it deletes more while no
	// manager stores them, one event gives the number of the earlier ones.
	MaxDeletions = 200
	// MaxMisplaced limits the findings of misplaced data that a node reports. Further ones follow when the first have ended.
	MaxMisplaced = 100
)
