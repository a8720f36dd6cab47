package released

import (
	"bytes"
	"context"
	"encoding/json"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/integration/internal/statedir"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/testenv"
)

// TestMain acts as ctl in the container of a backup task.
func TestMain(m *testing.M) {
	if os.Args[0] == backupspec.CtlFile {
		os.Exit(cli.Main(context.Background(), os.Args, cli.ProcessStreams()))
	}
	os.Exit(m.Run())
}

func TestTheBackupsOfVersion03AreListedAndRestored(t *testing.T) {
	repo := openRepository(t, "orders")
	backups := repo.list("", []string{"orders"}, []string{"orders", "photos"})
	first, wrong := backups[0], backups[1]
	repo.restore(first, map[string]string{"orders/rows": "first order\n"})
	if first.MayHaveCopies || !wrong.MayHaveCopies {
		t.Errorf("the backups are %+v, want that only the second one may have copies", backups)
	}

	// The job has given the command of the volume orders to photos too.
	if got := repo.list(wrong.ID, first.Volumes, wrong.Volumes)[1].WrongVolumes(); !slices.Equal(got, []string{"photos"}) {
		t.Errorf("the backup has the wrong files for %q, want photos", got)
	}
	const rows = "first order\nsecond order\n"
	repo.restore(wrong, map[string]string{"orders/rows": rows, "photos/rows": rows})
}

func TestTheBackupOfVersion04IsListedAndRestored(t *testing.T) {
	repo := openRepository(t, "notes")
	b := repo.list("", []string{"letters", "notes"})[0]
	repo.restore(b, map[string]string{"letters/inbox": "first letter\n", "notes/today": "first note\n"})
	if b.Keep != "90d" || b.MayHaveCopies || len(b.Mismatched) > 0 {
		t.Errorf("the backup is %+v, want the retention 90d and the right files", b)
	}
	swarm := release{t, "testdata/upgraded"}.state()
	if history := idText(t, swarm.Cluster().GetHistory()); b.History != history {
		t.Errorf("the backup has the history %q, want %s of the swarm that has made it", b.History, history)
	}
	if data := idText(t, swarm.VolumeByName("letters").GetId()); b.Data["letters"] != data {
		t.Errorf("the backup has the data %v, want %s for letters", b.Data, data)
	}
}

// A repository is a released restic repository with backups of volumes, on a server that only reads.
type repository struct {
	release
	restic, location string
	password         sealed.Secret
}

func openRepository(t *testing.T, name string) repository {
	t.Helper()
	restic := testenv.Built(t, "SKEP_RESTIC")
	t.Parallel()
	r, dir := release{t, "testdata/repositories"}, t.TempDir()
	r.must(statedir.Unpack(dir, r.path("store.tar.gz")))
	server := httptest.NewServer(restServer(os.DirFS(dir)))
	t.Cleanup(server.Close)
	key := sealed.NewSecret(bytes.TrimSpace(r.read("backup.key")))
	return repository{r, restic, "rest:" + server.URL + "/" + name, backupspec.Password(key, name)}
}

// restServer answers the reading requests of restic's REST protocol.
func restServer(store fs.FS) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		dir, name := path.Split(q.URL.Path)
		dir = strings.Trim(dir, "/")
		if name != "" {
			if path.Base(dir) == "data" {
				dir = path.Join(dir, name[:2])
			}
			http.ServeFileFS(w, q, store, path.Join(dir, name))
			return
		}
		names := []string{}
		files, _ := fs.ReadDir(store, dir) // the directory of a kind without files is missing
		for _, f := range files {
			names = append(names, f.Name())
		}
		json.NewEncoder(w).Encode(names)
	})
}

// list returns the backups, which must have the given volumes. It compares the volumes of the backup with the id, if that is set.
func (r repository) list(id string, volumes ...[]string) []backupspec.Backup {
	r.Helper()
	result, _ := r.run(backupspec.Task{Action: backupspec.List, Backup: id})
	if !slices.EqualFunc(result.Backups, volumes, func(b backupspec.Backup, want []string) bool { return slices.Equal(b.Volumes, want) }) {
		r.Fatalf("the backups are %+v, want those of the volumes %q", result.Backups, volumes)
	}
	return result.Backups
}

// restore restores all volumes of a backup, and compares their files.
func (r repository) restore(b backupspec.Backup, want map[string]string) {
	r.Helper()
	if _, got := r.run(backupspec.Task{Action: backupspec.Restore, Backup: b.ID}, b.Volumes...); !maps.Equal(got, want) {
		r.Errorf("backup %.8s has the files %q, want %q", b.ID, got, want)
	}
}

// inContainer is a script that runs a task with the paths of the backup image, and copies its volumes to $DIR/data. It uses a tmpfs, because
// a restore refuses a disk that is nearly full.
const inContainer = `set -e
mkdir "$DIR/root" && mount -t tmpfs root "$DIR/root" && cd "$DIR/root"
mkdir -p .` + backupspec.TempDir + ` .` + backupspec.DataDir + `
for volume in $VOLUMES; do mkdir .` + backupspec.DataDir + `/$volume; done
install -D "$CTL" .` + backupspec.CtlFile + `
install -D "$RESTIC" .` + backupspec.ResticFile + `
install -D /dev/null .` + backupspec.PasswordFile + ` && cat >.` + backupspec.PasswordFile + `
unshare --root=. ` + backupspec.CtlFile + ` ` + backupspec.Command + ` "$@"
cp -r .` + backupspec.DataDir + ` "$DIR/data"`

// run runs today's task with empty volumes, and returns its result and the files of the volumes.
func (r repository) run(task backupspec.Task, volumes ...string) (result backupspec.Result, files map[string]string) {
	r.Helper()
	ctl, err := os.Executable()
	r.must(err)
	dir := r.TempDir()
	task.Repository = r.location
	c := exec.CommandContext(r.Context(), "unshare", append([]string{"--map-root-user", "--mount", "sh", "-c", inContainer, "sh"}, task.Args()...)...)
	c.Env = append(os.Environ(), "DIR="+dir, "CTL="+ctl, "RESTIC="+r.restic, "VOLUMES="+strings.Join(volumes, " "))
	c.Stdin, c.Stderr = bytes.NewReader(r.password.Reveal()), r.Output()
	out, err := c.Output()
	if err != nil {
		r.Fatalf("%s: %v: %s", task.Args(), err, out)
	}
	r.must(json.Unmarshal(out, &result))
	return result, r.readTree(filepath.Join(dir, "data"))
}
