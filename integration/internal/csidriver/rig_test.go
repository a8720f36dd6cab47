package csidriver_test

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/testenv"
)

// inOwnMounts reports whether the process has a mount namespace for this test. Otherwise it runs the test in such a process, so
// that no other process of the machine inherits a mount, and checks that no loop device remains.
func inOwnMounts(t *testing.T) bool {
	const variable = "SKEP_TEST_OWN_MOUNTS"
	testenv.Need(t, testenv.Root, "mkfs.ext4", "/dev/loop-control")
	if os.Getenv(variable) != "" {
		return true
	}
	dir, err := os.MkdirTemp("", "csi") // the path of a socket must be short
	must(t, err)
	defer os.RemoveAll(dir)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-ginkgo.no-color", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"=1", "TMPDIR="+dir)
	child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := child.CombinedOutput()
	t.Logf("%s", out)
	must(t, err)
	files, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, f := range files {
		if backing, _ := os.ReadFile(f); strings.Contains(string(backing), filepath.Base(dir)) {
			t.Errorf("a loop device remains for %s", backing)
		}
	}
	return false
}

func must(t *testing.T, all ...error) {
	t.Helper()
	if err := errors.Join(all...); err != nil {
		t.Fatal(err)
	}
}

// A rig is a storage with a volume of 16 MiB with the tag "data", and the plugins of two hosts.
type rig struct {
	*csidriver.Storage
	a, b   *host
	handle string
	caller atomic.Value // the name of the host that has made the last call
}

// A host makes the calls for the volume of its rig.
type host struct {
	csi.NodeClient
	csi.ControllerClient
	t                             *testing.T
	rig                           *rig
	name, socket, staging, target string
	attachment                    map[string]string
}

var capability = csicall.Capability(nil)

// listen runs a server until the test ends, and returns its address.
func listen(t *testing.T, serve func(context.Context, net.Listener) error) string {
	dir, err := os.MkdirTemp("", "")
	must(t, err)
	l, err := net.Listen("unix", filepath.Join(dir, "sock"))
	must(t, err)
	ended := make(chan error)
	go func() { ended <- serve(t.Context(), l) }()
	t.Cleanup(func() { must(t, <-ended) })
	return "unix://" + l.Addr().String()
}

func newRig(t *testing.T) *rig {
	r := &rig{}
	r.Storage = csidriver.NewStorage(t.TempDir(), func(net.Addr) string { return r.caller.Load().(string) })
	storage := listen(t, r.Serve)
	r.b, r.a = r.newHost(t, "b", storage), r.newHost(t, "a", storage)
	created, err := r.a.create(t.Context(), "data")
	must(t, err)
	r.handle = created.GetVolume().GetVolumeId()
	return r
}

func (r *rig) newHost(t *testing.T, name, storage string) *host {
	h := &host{t: t, rig: r, name: name, staging: t.TempDir(), target: filepath.Join(t.TempDir(), "target")}
	h.socket = listen(t, csidriver.Plugin{Storage: storage, Node: true, Controller: true}.Serve)
	cc, err := grpc.NewClient(h.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() {
		cc.Close()
		syscall.Unmount(h.target, 0)
		syscall.Unmount(h.staging, 0)
	})
	h.NodeClient, h.ControllerClient = csi.NewNodeClient(cc), csi.NewControllerClient(cc)
	r.caller.Store(name)
	_, err = h.NodeGetInfo(t.Context(), &csi.NodeGetInfoRequest{})
	must(t, err)
	return h
}

func (h *host) create(ctx context.Context, tag string) (*csi.CreateVolumeResponse, error) {
	return h.CreateVolume(ctx, &csi.CreateVolumeRequest{
		Name: tag, Parameters: map[string]string{"tag": tag}, CapacityRange: &csi.CapacityRange{RequiredBytes: 16 << 20},
		VolumeCapabilities: []*csi.VolumeCapability{capability},
	})
}

// do makes the calls that the words stand for, up to the first that fails.
func (h *host) do(words string) (err error) {
	h.rig.caller.Store(h.name)
	ctx, id, larger := h.t.Context(), h.rig.handle, &csi.CapacityRange{RequiredBytes: 64 << 20}
	for word := range strings.FieldsSeq(words) {
		switch word {
		case "attach":
			var resp *csi.ControllerPublishVolumeResponse
			resp, err = h.ControllerPublishVolume(ctx, &csi.ControllerPublishVolumeRequest{VolumeId: id, NodeId: h.name, VolumeCapability: capability})
			h.attachment = resp.GetPublishContext()
		case "stage":
			_, err = h.NodeStageVolume(ctx, &csi.NodeStageVolumeRequest{VolumeId: id, PublishContext: h.attachment, StagingTargetPath: h.staging, VolumeCapability: capability})
		case "publish":
			_, err = h.NodePublishVolume(ctx, &csi.NodePublishVolumeRequest{
				VolumeId: id, PublishContext: h.attachment, StagingTargetPath: h.staging, TargetPath: h.target, VolumeCapability: capability,
			})
		case "grow":
			_, err = h.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: larger})
		case "expand":
			_, err = h.NodeExpandVolume(ctx, &csi.NodeExpandVolumeRequest{VolumeId: id, VolumePath: h.staging, CapacityRange: larger})
		case "bind":
			err = errors.Join(os.Mkdir(h.target, 0o700), syscall.Mount(h.staging, h.target, "", syscall.MS_BIND, ""))
		case "unpublish":
			_, err = h.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: h.target})
		case "unstage":
			_, err = h.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging})
		case "detach":
			_, err = h.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: h.name})
		case "delete":
			_, err = h.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: id})
		default:
			h.t.Fatalf("unknown call %q", word)
		}
		if err != nil {
			break
		}
	}
	return err
}
