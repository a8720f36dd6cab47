package csidriver

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A Storage is the storage system of the driver. Its methods are safe for concurrent use.
type Storage struct {
	dir    string
	hostAt func(net.Addr) string

	mu         sync.Mutex         // guards the fields below and the disks, so that one call takes effect at a time
	volumes    map[string]*volume // by handle
	hosts      map[string]bool    // those that have called NodeGetInfo
	faults     []*fault
	calls      []*call
	violations []string
}

type volume struct {
	handle   string
	options  map[string]string
	capacity int64
	topology []*csi.Topology
	disk     *disk             // nil for a directory of SeaweedFS
	attached map[string]string // the id of each attachment, by host
	staged   map[string]*mount // by host
}

// A mount is a volume that a host may have staged.
type mount struct {
	path    string
	targets map[string]bool
	device  *device // nil without a disk, and after a fence
}

// NewStorage returns a storage with its disks in dir. hostAt returns the name of the host with an address, which is the id of its node.
func NewStorage(dir string, hostAt func(net.Addr) string) *Storage {
	return &Storage{dir: dir, hostAt: hostAt, volumes: map[string]*volume{}, hosts: map[string]bool{}}
}

// Serve answers the plugins until ctx ends. It then fences all hosts.
func (s *Storage) Serve(ctx context.Context, l net.Listener) error {
	server := grpc.NewServer(grpc.UnaryInterceptor(s.intercept), grpc.WaitForHandlers(true))
	csi.RegisterControllerServer(server, &controller{Storage: s})
	csi.RegisterNodeServer(server, &mountTracker{Storage: s})
	err := serve(ctx, server, l)
	for host := range s.hosts {
		err = errors.Join(err, s.PowerCut(host))
	}
	return err
}

func serve(ctx context.Context, server *grpc.Server, l net.Listener) error {
	defer context.AfterFunc(ctx, server.Stop)()
	defer server.Stop()
	if err := server.Serve(l); ctx.Err() == nil {
		return err
	}
	return nil
}

// PowerCut ends the mounts of a host, and discards the data that it has not synced. Its attachments stay.
func (s *Storage) PowerCut(host string) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.volumes {
		err = errors.Join(err, v.fence(host))
		delete(v.staged, host)
	}
	return err
}

func (v *volume) fence(host string) error {
	m := v.staged[host]
	if m == nil || m.device == nil {
		return nil
	}
	if err := m.device.fence(); err != nil {
		return err
	}
	m.device = nil
	return nil
}

// A VolumeState is a volume as the storage has it.
type VolumeState struct {
	Handle   string
	Capacity int64
	// Attached and Staged are sorted names of hosts.
	Attached, Staged []string
}

// Volumes returns the volumes whose option "tag" has the value.
func (s *Storage) Volumes(tag string) (all []VolumeState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.volumes {
		if v.options[tagOption] == tag {
			all = append(all, VolumeState{v.handle, v.capacity, slices.Sorted(maps.Keys(v.attached)), slices.Sorted(maps.Keys(v.staged))})
		}
	}
	return all
}

var errIncomplete = status.Error(codes.InvalidArgument, "a required field is missing")

// find returns the volume of a request. present states for each other required field whether the request has it.
func (s *Storage) find(handle string, present ...bool) (*volume, error) {
	if handle == "" || slices.Contains(present, false) {
		return nil, errIncomplete
	}
	v := s.volumes[handle]
	if v == nil {
		return nil, status.Errorf(codes.NotFound, "there is no volume %s", handle)
	}
	return v, nil
}
