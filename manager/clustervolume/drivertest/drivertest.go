// Package drivertest provides the controller plugin of a CSI driver in memory, for tests that run the leader's workers of package
// clustervolume. A test passes the calls for the plugin to Driver.Answer.
package drivertest

import (
	"cmp"
	"fmt"
	"path"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A Driver creates, attaches, grows and deletes disks of at least 1 GiB, which it names disk-1, disk-2 and so on.
type Driver struct {
	mu               sync.Mutex // guards the fields below
	fault            string
	created, deleted int
}

// Fail lets the driver refuse each call about a volume with the text. An empty text ends that.
func (d *Driver) Fail(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = text
}

// Disks returns the number of disks that the driver has created and not deleted.
func (d *Driver) Disks() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.created - d.deleted
}

// Answer answers a call, as the agent of the plugin's node does.
func (d *Driver) Answer(call *dispatchv1.CallDriverRequest, answer *dispatchv1.CallDriverResponse) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	method := path.Base(call.GetMethod())
	result := describe(method, call.GetDriver())
	if result == nil && d.fault != "" {
		answer.Code, answer.Message = uint32(codes.ResourceExhausted), d.fault
		return nil
	}
	switch method {
	case "CreateVolume":
		var q csi.CreateVolumeRequest
		err = proto.Unmarshal(call.GetRequest(), &q)
		d.created++
		result = &csi.CreateVolumeResponse{Volume: &csi.Volume{
			VolumeId: fmt.Sprint("disk-", d.created), CapacityBytes: max(q.GetCapacityRange().GetRequiredBytes(), 1<<30), VolumeContext: q.GetParameters(),
		}}
	case "ControllerExpandVolume":
		var q csi.ControllerExpandVolumeRequest
		err = proto.Unmarshal(call.GetRequest(), &q)
		result = &csi.ControllerExpandVolumeResponse{CapacityBytes: q.GetCapacityRange().GetRequiredBytes()}
	case "ValidateVolumeCapabilities":
		result = &csi.ValidateVolumeCapabilitiesResponse{Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{}}
	case "DeleteVolume":
		d.deleted++
	}
	encoded, encodeErr := proto.Marshal(result)
	answer.Response = encoded
	return cmp.Or(err, encodeErr)
}

// describe answers the methods that are about the driver itself. It returns nil for the others.
func describe(method, driver string) proto.Message {
	switch method {
	case "GetPluginInfo":
		return &csi.GetPluginInfoResponse{Name: driver}
	case "GetPluginCapabilities":
		return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
			{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}}},
			{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}}},
		}}
	case "ControllerGetCapabilities":
		all := &csi.ControllerGetCapabilitiesResponse{}
		for _, can := range []csi.ControllerServiceCapability_RPC_Type{
			csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME, csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		} {
			all.Capabilities = append(all.Capabilities, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: can}}})
		}
		return all
	}
	return nil
}
