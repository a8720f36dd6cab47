package clusterspec

// The labels of Docker's stacks.
const (
	// StackLabel is the label with the name of the stack. All its objects have it.
	StackLabel = "com.docker.stack.namespace"
	// StackImageLabel is the label of a service with its image as the stack file names it.
	StackImageLabel = "com.docker.stack.image"
)
