package exec

// A LoadedImage is an image that a runtime has read from an archive.
type LoadedImage struct {
	// Name is complete, for example "docker.io/library/app:1".
	Name, Digest string
}
