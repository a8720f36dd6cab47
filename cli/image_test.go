package cli_test

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

func threeImages() []*localv1.Image {
	digest := func(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }
	return []*localv1.Image{
		{Name: "docker.io/library/nginx:1@" + digest("1"), Digest: digest("1"), Size: 5 << 20, PulledAt: beforeEpoch(48 * time.Hour), UsedAt: beforeEpoch(3 * time.Hour), Use: localv1.ImageUse_IMAGE_USE_RUNNING},
		{Name: "example.com/app:2", Digest: digest("2"), Size: 3 << 20, PulledAt: beforeEpoch(24 * time.Hour), UsedAt: beforeEpoch(2 * time.Hour), Use: localv1.ImageUse_IMAGE_USE_ENDED},
		{Name: "example.com/old@" + digest("3"), Digest: digest("3"), Size: 1 << 20, Use: localv1.ImageUse_IMAGE_USE_NONE},
	}
}

func TestImageList(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Daemon.Images = threeImages()
		for args, want := range map[string]string{
			"image ls": "REPOSITORY        TAG       DIGEST                SIZE      PULLED         LAST USED     USE\n" +
				"nginx             1         sha256:111111111111   5MiB      2 days ago     3 hours ago   running\n" +
				"example.com/app   2         sha256:222222222222   3MiB      24 hours ago   2 hours ago   ended\n" +
				"example.com/old   <none>    sha256:333333333333   1MiB                                   none\n",
			"image ls -q": "sha256:" + strings.Repeat("1", 64) + "\nsha256:" + strings.Repeat("2", 64) + "\nsha256:" + strings.Repeat("3", 64) + "\n",
			"image ls --format {{.Repository}}:{{.Use}}": "nginx:running\nexample.com/app:ended\nexample.com/old:none\n",
		} {
			r := s.RunLine(args)
			if r.Code != 0 || r.Out != want {
				s.Errorf("%s: exit %d, output\n%swant\n%s%s", args, r.Code, r.Out, want, r.Err)
			}
		}
	})
}

func TestImagePruneAsksForConfirmation(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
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
			s.Daemon.Images = threeImages()
			r := s.RunLine(tt.args + " <" + tt.answer)
			check(s.T, r, tt.code, tt.out, tt.stderr...)
			if r.Out != tt.out || len(s.Daemon.Images) != tt.left {
				s.Errorf("%s answered %q: output %q and %d images left, want %q and %d", tt.args, tt.answer, r.Out, len(s.Daemon.Images), tt.out, tt.left)
			}
		}
		s.Daemon.Images = nil
		shows(s, "image prune", "", "no image to remove: all images of this host are needed")
	})
}

func TestImageLoadSendsTheWholeArchiveToEachNode(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 4}, func(s *clitest.Swarm) {
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{ // it waits for approval
			Id: swarmtest.Num(20).Bytes(), Role: modelv1.Role_ROLE_WORKER, Membership: modelv1.Membership_MEMBERSHIP_PENDING,
			Spec: &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
		}}})
		for _, size := range []int{0, 10, 64 << 10, 200_000} {
			archive := strings.Repeat("0123456789", size)[:size]
			file := filepath.Join(s.TempDir(), "app.tar")
			if err := os.WriteFile(file, []byte(archive), 0o600); err != nil {
				s.Fatal(err)
			}
			for args, nodes := range map[string]string{
				file: "dev01 dev02 dev03 dev04", "-": "dev01 dev02 dev03 dev04", "--node dev04 -": "dev04", "--node dev02 --node dev04 " + file: "dev02 dev04",
			} {
				r := s.RunIn(s.Context(), iostreams.Streams{In: strings.NewReader(archive)}, strings.Fields("image load "+args)...)
				got := s.TakeArchives()
				want, out := map[string]string{}, ""
				for name := range strings.FieldsSeq(nodes) {
					want[name], out = archive, out+name+": loaded app:1\n"
				}
				if r.Code != 0 || r.Out != out || !maps.Equal(got, want) {
					s.Errorf("%s with %d bytes: exit %d, output %q, %d archives; want the whole archive on %s\n%s", args, size, r.Code, r.Out, len(got), nodes, r.Err)
				}
			}
		}
	})
}

func TestImageLoadServesEightNodesAtATime(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 9}, func(s *clitest.Swarm) {
		s.LoadTime = time.Minute
		began := time.Now()
		r := s.RunLine("image load -")
		if took := time.Since(began).Round(time.Minute); r.Code != 0 || len(s.TakeArchives()) != 9 || took != 2*time.Minute {
			s.Errorf("exit %d after %v, want 0 after two rounds\n%s%s", r.Code, took, r.Out, r.Err)
		}
	})
}

func TestImageLoadNamesTheNodesWithoutTheImages(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 4}, func(s *clitest.Swarm) {
		s.PowerOff(2)
		check(s.T, s.RunLine("image load -"), 4, "dev03: loaded app:1\n", "load images on dev02: node dev02 is down", "1 of 4 nodes", "--node NODE")
		s.Want("image load --node dev02 -", 1, "node dev02 is down")
		check(s.T, s.RunArgs("image", "load", "--node", "dev01", s.TempDir()), 1, "", "is a directory")
		s.Want("image load missing.tar", 2, "open missing.tar")
		s.Want("image load", 2, "want one FILE")
	})
}
