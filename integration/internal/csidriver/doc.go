// Package csidriver is a CSI driver for tests, together with its storage system.
//
// A [Storage] runs in the process of the test, as the API of a cloud does outside the swarm. A [Plugin] runs in a container, and
// passes each call to the storage. The storage logs the call, applies the faults that the test has set, and records each
// violation of the order that CSI prescribes.
//
// A volume is in one of two stores:
//
//   - By default it is an ext4 file system on a loop device. A detach fences: no later write of the old host reaches the volume,
//     not even from its page cache.
//   - With the option filer it is a directory of SeaweedFS, which "weed mount" mounts with FUSE. A detach does nothing.
//
// Package integration/internal/lab builds the image and starts the storage.
//
// Invariant: the package changes only loop devices that it has set up, and the kernel frees each one after its last use.
package csidriver

// Name is the name of the driver.
const Name = "csi.lab"

// HostSegment is the key of the topology segment with the name of a host.
const HostSegment = "host"

// StorageVariable is the environment variable with the address of the storage for the program of the plugin.
const StorageVariable = "LAB_STORAGE"

// The options of a volume.
const (
	tagOption   = "tag"   // names the volume in faults and in the log
	filerOption = "filer" // HOST:PORT of a filer of SeaweedFS
	keyOption   = "key"   // the value that the secret "key" must have in all calls with secrets
)

// The gRPC headers between a node plugin and the storage.
const (
	doneHeader   = "done"   // the plugin has completed the call, which it has announced before
	deviceHeader = "device" // the path of the loop device to stage
	serialHeader = "serial" // the serial number that this device must have
)
