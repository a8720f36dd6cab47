package virtualtime

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/backup/seal"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A pair of age keys for tests.
const (
	backupRecipient = "age10485grkaaph0kq8e88jk6jypr07amq3czxdrsgh5hmdpfy3dzghq3z778p"
	backupIdentity  = "AGE-SECRET-KEY-1VU2K8G0DZ0QX42SHP4436K0CJCC0RP5AEGQHDHLDQT4QJWTQ2EQSSUSV8X"
)

// restartWithBackupCommand restarts the daemon of the host.
func (h *host) restartWithBackupCommand(line string) {
	h.shutdown()
	h.backupCommand = line
	h.start()
}

func decryptBackup(t *testing.T, path string) []byte {
	t.Helper()
	key, err := seal.Identities([]byte(backupIdentity))
	if err != nil {
		t.Fatal(err)
	}
	r, err := key.Decrypt(bytes.NewReader(mustRead(t, path)))
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestScheduledBackupsOutliveTheLeaderAndRestore gives the command to one follower only.
func TestScheduledBackupsOutliveTheLeaderAndRestore(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const every = 10 * time.Minute
		ms, dir := c.managers(3, nil), filepath.Join(t.TempDir(), "mounted")
		ms[2].restartWithBackupCommand(`/bin/cat > "` + dir + `/$SKEP_BACKUP_NAME"`)
		ms[0].ready(3)
		status := func() *modelv1.BackupStatus { return ms[1].record().GetBackups() }

		ms[0].updateSettings(&modelv1.ClusterSpec{Backup: &modelv1.BackupSchedule{Every: int64(every), Recipients: []string{backupRecipient}}})
		c.until(10*time.Second, "a failure without the directory", func() bool { return status().GetFailures() == 1 })
		if got := status().GetFailure(); !strings.HasPrefix(got, "m3: backup command: exit status") || strings.Contains(got, dir) {
			t.Errorf("the failure is %q, want the manager and the exit status only", got)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		c.until(2*time.Minute, "the first backup", func() bool { return status().GetSavedBy() == "m3" && status().GetFailures() == 0 })
		first := status().GetSavedAt()

		ms[0].mustCreate("web")
		ms[0].kill()
		time.Sleep(every + 30*time.Second)
		files, err := filepath.Glob(dir + "/skep-*.backup")
		if apart := time.Duration(status().GetSavedAt() - first); err != nil || len(files) != 2 || apart < every {
			t.Fatalf("got the files %q, %v apart, %v; want two, at least %v apart", files, apart, err, every)
		}
		ms[1].awaitAuditRecord("the backup", func(r audit.Record) bool {
			return r.Did == "SaveBackup" && len(r.Objects) == 1 && r.Objects[0].Became == "backup saved by m3"
		})

		ms[1].kill()
		ms[2].kill()
		if got := c.host("r1").mustRestore(decryptBackup(t, files[1]), false).GetManifest().GetCounts(); got.GetServices() != 1 || got.GetNodes() != 3 {
			t.Errorf("the restored swarm has %v, want the service and three nodes", got)
		}
	})
}
