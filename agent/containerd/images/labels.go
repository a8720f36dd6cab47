package images

// Labels of images.
const (
	// labelPulled is the time when this program pulled the image.
	labelPulled = "skep.pulled"
	// labelUsed is the time when a container was last created from the image.
	labelUsed = "skep.used"
	// labelServices is on images that were pulled with the login of a service: "private", and the ids of the
	// services that were able to pull the image.
	labelServices = "skep.services"
	// labelSources identifies the files of this host from which the backup image was made.
	labelSources = "skep.sources"
)

// Labels of the leases of loads.
const (
	// labelLoadOwner is the state directory of the daemon, because several daemons can share a containerd.
	labelLoadOwner = "skep.load-owner"
	// labelLoadProcess is the thisProcess of the daemon.
	labelLoadProcess = "skep.load-process"
)
