package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAProgramIsRejectedOnlyIfTheImageShowsThatItCannotStart(t *testing.T) {
	t.Parallel()
	link := func(target string) *fstest.MapFile {
		return &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(target)}
	}
	image := fstest.MapFS{
		"usr/bin/app": {Mode: 0o755}, "usr/local/bin/app": {Mode: 0o644}, "srv/run": {Mode: 0o100}, "srv/text": {Mode: 0o644}, "data/old": link("/none"),
		"bin": link("usr/bin"), "srv/absolute": link("/bin/app"), "srv/up": link("../../../bin/app"), "srv/broken": link("/bin/sh"),
		"srv/stored": link("/data/app"), "srv/loop": link("loop"),
	}
	const missing, plain, refused = "no such file in the image", "it is not executable", "checkFile refuses it"
	checkFile := func(r *modelv1.FileReference) error {
		if r.GetName() == "plain" {
			return errors.New(refused)
		}
		return nil
	}
	for program, want := range map[string]string{
		"app": "", "/bin/app": "", "./run": "", "./absolute": "", "./up": "", "/bin/../bin/app": "",
		"run": missing, "/srv2": missing, "./broken": missing, "/database/app": missing,
		"./text": plain, "/srv": plain,
		"/run/secrets/plain": refused, "plain": refused, "/usr/bin/plain": refused, "/data/plain": "",
		"/data/app": "", "/data/old": "", "./stored": "", "/usr/bin/mounted": "", "/new/dir/config.sh": "", "/declared/app": "", "/proc/self/exe": "", "./loop": "",
	} {
		tmpl := &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Args: []string{program}, Mounts: []*modelv1.Mount{{Target: "/data/"}, {Target: "/bin/mounted"}}},
			Configs: []*modelv1.FileReference{
				{Target: "/new/dir/config.sh"}, {Name: "plain", Target: "/bin/plain"}, {Name: "plain", Target: "/data/plain"},
				{Name: "plain", Target: "/usr/local/sbin/app"}, // the search goes on in PATH
			},
			Secrets: []*modelv1.FileReference{{Name: "plain", Target: "/run/secrets/plain"}},
		}
		err := findProgram(image, tmpl, imagespec.ImageConfig{WorkingDir: "/srv", Volumes: map[string]struct{}{"/declared": {}}}, checkFile)
		if _, got, _ := strings.Cut(fmt.Sprint(err), ": "); got != want {
			t.Errorf("%s: got %v, want %q", program, err, want)
		}
	}
}
