//go:build lab

package clustervolumes

import (
	"os"
	"testing"
)

// With --check-volume-lifecycle, the driver refuses calls in the wrong order.
func TestThePublicHostPathDriverAttachesAndGrowsAVolume(t *testing.T) {
	image := os.Getenv("SKEP_CSI_HOSTPATH")
	if image == "" {
		t.Skip("needs SKEP_CSI_HOSTPATH, the path of a tar archive with the files of the image of csi-driver-host-path")
	}
	const driver, state = "hostpath.csi.k8s.io", "cat /var/lib/hostpath/state.json"
	s := newSwarm(t, "m1")
	s.check(s.Lab.PushRootFS(s.Ctx, image, "/hostpathplugin", "library/hostpath"))
	s.do("mkdir /var/lib/hostpath; ctl service create" + quickly + "--name disks --mode global --csi-node " + driver + " --csi-controller " + driver +
		" --env 'NODE={{.Node.Hostname}}' --mount type=bind,source=/var/lib/hostpath,target=/csi-data-dir " +
		"hostpath '--endpoint=$(CSI_ENDPOINT)' '--nodeid=$(NODE)' --enable-attach --check-volume-lifecycle -v=3")
	s.do("ctl volume create --driver " + driver + " --required-bytes 16M data")
	s.createWriter("data", "--exclusive")
	s.writes("data", "")
	s.do(state, `"Attached":true`, `"VolSize":16777216`)
	s.do("test -s /var/lib/hostpath/*/lines")

	s.do("ctl volume update --required-bytes 32M data; "+state, `"VolSize":33554432`)
	s.Until("m1", "ctl service logs disks 2>&1 | grep -o NodeExpandVolume", "NodeExpandVolume")

	s.do("ctl service update -q --force disks; ctl service update -q --force data")
	s.writes("data", "")
	s.do("ctl service scale data=0")
	s.Until("m1", state, `"Attached":false`)
	s.do("ctl service scale data=1")
	s.writes("data", "")

	if left := s.do("ctl service rm data >&2; ctl volume rm --yes data >&2; ls /var/lib/hostpath"); left != "state.json" {
		t.Errorf("the driver has the files %q, want only state.json", left)
	}
	s.do("ctl service logs disks >log 2>&1; grep -q DeleteVolume log; ! grep 'GRPC error' log")
	s.do("ctl service rm disks")
}
