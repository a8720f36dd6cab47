// Package clustervolumes tests cluster volumes on lab hosts, with the driver of integration/internal/csidriver. A test fails if a
// confirmed write is lost, or if a call violates the order that CSI prescribes. One more test runs the public
// csi-driver-host-path, if SKEP_CSI_HOSTPATH names its image.
//
// It needs the build tag lab. All tests but one are long.
package clustervolumes
