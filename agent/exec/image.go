package exec

import "errors"

// These errors end the pull of a spare image, which no task waits for.
var (
	// ErrNoRoom means that the disk is too full for the image.
	ErrNoRoom = errors.New("no room for a spare image")
	// ErrTaskPulls means that the pull has not started, because a task is pulling an image.
	ErrTaskPulls = errors.New("a task is pulling an image")
	// ErrSpareYielded means that the pull was interrupted, because a task began to pull an image.
	ErrSpareYielded = errors.New("a task began to pull an image")
)

// A LoadedImage is an image that a runtime has read from an archive.
type LoadedImage struct {
	// Name is complete, for example "docker.io/library/app:1".
	Name, Digest string
}
