package released

import (
	"encoding/json"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A volumeRecord is a volume.json as the released versions wrote it.
type volumeRecord struct {
	ID, Copy                   string
	CreatedAt                  time.Time `json:"created_at"`
	Labels                     map[string]string
	Anonymous, Mounted, Filled bool
	Origin                     struct{ Backup string }
}

// TestTheVolumesOfANodeOpen lists the volumes in each state directory, and gives each named one to a new task.
func TestTheVolumesOfANodeOpen(t *testing.T) {
	eachSwarm(t, func(r release) {
		swarm := r.state()
		for _, row := range r.table(5, "state", "journals.tsv") {
			host := row[0]
			dir := filepath.Join(r.unpack(host), "volumes")
			volumes := volume.New(dir)
			list, err := volumes.List(r.Context(), &dispatchv1.ListVolumesRequest{})
			r.must(err)
			if files, _ := fs.Glob(os.DirFS(dir), "*/volume.json"); len(list.GetVolumes()) != len(files) {
				r.Errorf("%s lists %d volumes, want one for each of %q", host, len(list.GetVolumes()), files)
			}
			pinned, err := volumes.Pinned()
			r.must(err)
			for v := range swarm.VolumesByNode(idOf(r, nodeNamed(r, swarm, host))) {
				if got, want := pinned[v.GetName()], parseID(r, v.GetId()); v.GetUsed() && got != want {
					r.Errorf("%s: volume %s has the id %s, want %s as in the managers' state", host, v.GetName(), got, want)
				}
			}
			for _, v := range list.GetVolumes() {
				r.Run(host+"/"+v.GetName(), func(t *testing.T) { release{t, r.dir}.checkVolume(volumes, v) })
			}
		}
	})
}

// checkVolume compares a listed volume with its record, and attaches it to tasks.
func (r release) checkVolume(volumes *volume.Manager, v *modelv1.NodeVolume) {
	dir := filepath.Dir(v.GetPath())
	text, files := r.readTree(dir)["volume.json"], r.readTree(v.GetPath())
	var want volumeRecord
	r.must(json.Unmarshal([]byte(text), &want))
	if idText(r, v.GetId()) != want.ID || idText(r, v.GetCopy()) != want.Copy || v.GetOrigin().GetBackup() != want.Origin.Backup {
		r.Errorf("the volume is %v, want the id, copy and origin of %s", v, text)
	}
	if v.GetCreatedAt() != want.CreatedAt.UnixNano() || !maps.Equal(v.GetLabels(), want.Labels) || v.GetAnonymous() != want.Anonymous {
		r.Errorf("the volume is %v, want the time, labels and kind of %s", v, text)
	}
	if want.Anonymous {
		return // no other task gets it
	}

	mount := exec.Volume{Name: v.GetName(), Target: "/data", MustExist: true}
	if want.ID != "" {
		mount.Pin = &exec.Pin{ID: parseID(r, v.GetId()), Used: true}
	}
	refuses := func(reason string) {
		if _, err := volumes.Attach(r.Context(), id.New(), mount); err == nil || !strings.Contains(err.Error(), reason) {
			r.Errorf("a task gets the volume without its data: %v; want %q", err, reason)
		}
	}
	if want.Mounted { // the archive does not have the disk
		refuses("is not a mount point any more")
		return
	}
	path, err := volumes.Attach(r.Context(), id.New(), mount)
	r.must(err)
	if got := r.readTree(path); !maps.Equal(got, files) {
		r.Errorf("a task gets the files %q, want %q", got, files)
	}
	for _, fault := range (paths{}).differences(parseJSON(r.T, []byte(text)), parseJSON(r.T, []byte(r.readTree(dir)["volume.json"])), "") {
		r.Errorf("volume.json after a task has got the volume: %s", fault)
	}
	if want.Filled {
		for _, emptied := range []string{path, filepath.Join(dir, "tasks")} {
			r.must(os.RemoveAll(emptied))
			r.must(os.Mkdir(emptied, 0o755))
		}
		refuses("is empty, but had files")
	}
}

// idText returns an id as text, or "" if it is not set.
func idText(t testing.TB, b []byte) string {
	t.Helper()
	if len(b) == 0 {
		return ""
	}
	return parseID(t, b).String()
}

// readTree returns the content of each file below a directory, by its relative path.
func (r release) readTree(dir string) map[string]string {
	r.Helper()
	files := map[string]string{}
	r.must(fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(content)
		return err
	}))
	return files
}
