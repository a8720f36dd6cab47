package cli_test

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withImages returns a swarm whose host has three images.
func withImages() *clitest.Swarm {
	s := clitest.ThreeManagers()
	digest := func(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }
	s.Images = []*localv1.Image{
		{Name: "docker.io/library/nginx:1@" + digest("1"), Digest: digest("1"), Size: 5 << 20, PulledAt: clitest.Ago(48 * time.Hour), UsedAt: clitest.Ago(3 * time.Hour), Use: localv1.ImageUse_IMAGE_USE_RUNNING},
		{Name: "example.com/app:2", Digest: digest("2"), Size: 3 << 20, PulledAt: clitest.Ago(24 * time.Hour), UsedAt: clitest.Ago(2 * time.Hour), Use: localv1.ImageUse_IMAGE_USE_ENDED},
		{Name: "example.com/old@" + digest("3"), Digest: digest("3"), Size: 1 << 20, Use: localv1.ImageUse_IMAGE_USE_NONE},
	}
	return s
}

func TestImageList(t *testing.T) {
	t.Parallel()
	s := withImages()
	for args, want := range map[string]string{
		"image ls": "REPOSITORY        TAG       DIGEST                SIZE      PULLED         LAST USED     USE\n" +
			"nginx             1         sha256:111111111111   5MiB      2 days ago     3 hours ago   running\n" +
			"example.com/app   2         sha256:222222222222   3MiB      24 hours ago   2 hours ago   ended\n" +
			"example.com/old   <none>    sha256:333333333333   1MiB                                   none\n",
		"image ls -q": "sha256:" + strings.Repeat("1", 64) + "\nsha256:" + strings.Repeat("2", 64) + "\nsha256:" + strings.Repeat("3", 64) + "\n",
		"image ls --format {{.Repository}}:{{.Use}}": "nginx:running\nexample.com/app:ended\nexample.com/old:none\n",
	} {
		r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{Now: func() time.Time { return clitest.Epoch }}, strings.Fields(args)...)
		if r.Code != 0 || r.Out != want {
			t.Errorf("%s: exit %d, output\n%swant\n%s%s", args, r.Code, r.Out, want, r.Err)
		}
	}
}

func TestImagePruneAsksForConfirmation(t *testing.T) {
	t.Parallel()
	old := "example.com/old@sha256:" + strings.Repeat("3", 64) + "\n"
	for _, tt := range []struct {
		answer, args string
		code         int
		out          string
		left         int
		stderr       []string
	}{
		{"y\n", "image prune", 0, old, 2, []string{"REPOSITORY", "example.com/old", "remove these images? [y/N]", "Total reclaimed space: 1MiB\n"}},
		{"n\n", "image prune", 1, "", 3, []string{"not confirmed", "ctl image prune --force"}},
		{"", "image prune", 1, "", 3, []string{"not confirmed"}},
		{"", "image prune -f", 0, old, 2, nil},
		{"yes\n", "image prune --all", 0, "example.com/app:2\n" + old, 1, []string{"remove these images?"}},
		{"", "image prune -a -f", 0, "example.com/app:2\n" + old, 1, nil},
	} {
		s := withImages()
		r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: strings.NewReader(tt.answer)}, strings.Fields(tt.args)...)
		check(t, r, tt.code, tt.out, tt.stderr...)
		if r.Out != tt.out || len(s.Images) != tt.left {
			t.Errorf("%s answered %q: output %q and %d images left, want %q and %d", tt.args, tt.answer, r.Out, len(s.Images), tt.out, tt.left)
		}
	}
	check(t, clitest.Run(t, clitest.ThreeManagers(), "image", "prune"), 0, "", "no image to remove: all images of this host are needed")
}

func TestImageLoadSendsTheWholeArchiveToEachNode(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 10, 64 << 10, 200_000} {
		archive := strings.Repeat("0123456789", size)[:size]
		file := filepath.Join(t.TempDir(), "app.tar")
		if err := os.WriteFile(file, []byte(archive), 0o600); err != nil {
			t.Fatal(err)
		}
		for args, nodes := range map[string]string{
			file: "dev01 dev02 dev03 dev10", "-": "dev01 dev02 dev03 dev10", "--node dev10 -": "dev10", "--node dev02 --node dev10 " + file: "dev02 dev10",
		} {
			s := clitest.ThreeManagers().AddTokens() // with a node that waits for approval
			r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: strings.NewReader(archive)}, strings.Fields("image load "+args)...)
			want, out := map[string]string{}, ""
			for name := range strings.FieldsSeq(nodes) {
				want[name], out = archive, out+name+": loaded app:1\n"
			}
			if r.Code != 0 || r.Out != out || !maps.Equal(s.Archives, want) {
				t.Errorf("%s with %d bytes: exit %d, output %q, %d archives; want the whole archive on %s\n%s", args, size, r.Code, r.Out, len(s.Archives), nodes, r.Err)
			}
		}
	}
}

func TestImageLoadNamesTheNodesWithoutTheImages(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[1].Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	check(t, clitest.Run(t, s, "image", "load", "-"), 4, "dev03: loaded app:1\n", "load images on dev02: node dev02 is down", "1 of 4 nodes", "--node NODE")
	check(t, clitest.Run(t, s, "image", "load", "--node", "dev02", "-"), 1, "", "node dev02 is down")
	check(t, clitest.Run(t, s, "image", "load", "--node", "dev01", t.TempDir()), 1, "", "is a directory")
	check(t, clitest.Run(t, s, "image", "load", "missing.tar"), 2, "", "open missing.tar")
	check(t, clitest.Run(t, s, "image", "load"), 2, "", "want one FILE")
}
