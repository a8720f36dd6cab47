package containerd

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASysctlIsRejectedOnlyIfNoContainerOfTheNodeCanHaveIt(t *testing.T) {
	t.Parallel()
	kernel := fstest.MapFS{"net/core/somaxconn": {}, "net/ipv4/conf/all/rp_filter": {}, "net/netfilter/nf_log": {}, "kernel/shmmax": {}, "vm/max_map_count": {}}
	for name, want := range map[string]bool{
		"net.core.somaxcon": true, "kernel.shmmux": true, "net.ipv4.conf.all.rp": true, "vm.max_map_count": true,
		"net.core.somaxconn": false, "net/core/somaxconn": false, "kernel.shmmax": false, "net.ipv4.conf.eth1.rp_filter": false,
		"net.netfilter.nf_conntrack_acct": false, "net.nf_conntrack_max": false, "net.sctp.rto_min": false, "net..core.somaxconn": false,
	} {
		if err := checkSysctls(kernel, map[string]string{name: "1"}); (err != nil) != want {
			t.Errorf("%s: got %v, want an error: %t", name, err, want)
		}
	}
}

func TestAPathIsRejectedOnlyIfTheImageHasTheOtherKindOfFileThere(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	image := fstest.MapFS{"etc/app/conf": {}, "data/app/conf": {}, "link": {Mode: fs.ModeSymlink, Data: []byte("/etc/app")}}
	bind := func(source, target string) *modelv1.Mount {
		return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: target}
	}
	for name, c := range map[string]struct {
		mount       *modelv1.Mount
		dir, config string
		rejected    bool
	}{
		"a file on a directory":           {mount: bind(file, "/etc/app/"), rejected: true},
		"a file on a link to a directory": {mount: bind(file, "/link"), rejected: true},
		"a directory on a file":           {mount: bind(dir, "/link/conf"), rejected: true},
		"a tmpfs on a file":               {mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/etc/app/conf"}, rejected: true},
		"a config on a directory":         {config: "/etc/app", rejected: true},
		"a file as working directory":     {dir: "/etc/app/conf", rejected: true},
		"a file on a file":                {mount: bind(file, "/etc/app/conf")},
		"a device on a file":              {mount: bind(os.DevNull, "/etc/app/conf")},
		"a directory on a link to one":    {mount: bind(dir, "/link")},
		"a volume's subpath on a file":    {mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Target: "/etc/app/conf"}},
		"new paths":                       {mount: bind(file, "/new/a"), config: "/new/b", dir: "/new/c"},
		"paths in a volume":               {mount: bind(file, "/data/app"), dir: "/data/app/conf"},
		"paths in a bind":                 {mount: bind(dir, "/etc"), config: "/link", dir: "/link/conf"},
	} {
		tmpl := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Dir: c.dir, Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Target: "/data"}}}}
		if c.mount != nil {
			tmpl.Container.Mounts = append(tmpl.Container.Mounts, c.mount)
		}
		if c.config != "" {
			tmpl.Configs = []*modelv1.FileReference{{Target: c.config}}
		}
		if err := checkPaths(image, tmpl, imagespec.ImageConfig{}); (err != nil) != c.rejected {
			t.Errorf("%s: got %v, want an error: %t", name, err, c.rejected)
		}
	}
}
