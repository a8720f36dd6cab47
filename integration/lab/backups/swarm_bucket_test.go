//go:build lab

package backups

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
)

// A pair of age keys for tests.
const (
	swarmRecipient = "age10485grkaaph0kq8e88jk6jypr07amq3czxdrsgh5hmdpfy3dzghq3z778p"
	swarmIdentity  = "AGE-SECRET-KEY-1VU2K8G0DZ0QX42SHP4436K0CJCC0RP5AEGQHDHLDQT4QJWTQ2EQSSUSV8X"
)

func TestASwarmIsRestoredFromItsBucketAndUploadsOnlyWhenAnAdminSaysSo(t *testing.T) {
	const page, lost = "backup-and-restore", "all-hosts-lost"
	s := newSwarm(t, (*lab.Host).CreateDisk)
	bucket := "https://s3.example.com/swarm-backups=" + strings.TrimPrefix(s.store.S3, "s3:")
	uploads := func() int {
		files, err := filepath.Glob(s.store.MachinePath(lab.StoreDir + "/skep-*.backup"))
		s.check(err)
		return len(files)
	}
	s.do("printf '" + lab.S3Login + "' >swarm-s3.env; echo " + swarmIdentity + " >swarm.key; echo honey | ctl config create jar -")
	s.do("sed s/store-secret/wrong/ swarm-s3.env >wrong.env; ctl secret create wrong wrong.env")
	s.refused("ctl swarm update --backup-every 1h --backup-recipient "+swarmRecipient+" --backup-login wrong --backup-repository "+s.store.S3,
		"dev01: upload: the store answers 403")
	s.do("ctl info 2>&1", "the scheduled backup has failed")
	s.refused("ctl swarm check", "backup (high)", "the store answers 403")

	out := s.typed(page, "### To an S3 bucket", bucket, "PUBLIC_KEY="+swarmRecipient)
	if !strings.Contains(out, "dev01 has uploaded a backup") || uploads() != 1 {
		t.Fatalf("the bucket has %d backups after %q, want one", uploads(), out)
	}

	// The same file keeps the secret, and wrong credentials do not replace those that work.
	const logins = "ctl secret ls --format '{{.Name}} {{.ID}}' | grep swarm"
	first := s.do(logins)
	s.do("ctl swarm update --backup-login-file swarm-s3.env")
	s.refused("ctl swarm update --backup-login-file wrong.env", "keeps its previous credentials", "the store answers 403")
	if now := s.do(logins); now != first {
		t.Fatalf("the logins are %q, want %q", now, first)
	}
	s.do("echo '# new' >>swarm-s3.env; ctl swarm update --backup-login-file swarm-s3.env 2>&1; ctl info", "has uploaded", "Login: swarm.backup.login\n")
	if now := s.do(logins); now == first || strings.Contains(now, "\n") {
		t.Fatalf("the logins are %q, want one in place of %q", now, first)
	}

	// A command gets the backups too, and its failure is not hidden by the upload.
	s.check(s.Hosts["dev01"].StopDaemon(s.Ctx))
	s.check(s.Hosts["dev01"].StartDaemon(s.Ctx, "--backup-command", "cat >/tmp/copies/newest"))
	s.Until("dev01", "ctl node ls", "Ready")
	s.do("echo wax | ctl config create comb -; ctl secret rotate swarm.backup.login swarm-s3.env")
	s.Until("dev01", "ctl info", "backup command: exit status")
	s.do("mkdir copies; ctl swarm update --backup-login-file swarm-s3.env; ctl swarm backup verify --identity swarm.key copies/newest")

	files := s.pack("swarm-s3.env swarm.key")
	s.check(s.Hosts["dev01"].Kill())
	before := uploads()
	s = s.newHost("new01", files)
	s.typed(lost, "### Download the backup", bucket, "~/swarm.key=swarm.key")
	if out := s.typed(lost, "## 4. Restore the swarm"); !strings.Contains(out, "a restored swarm does not upload") {
		t.Errorf("the restore has printed %q, want a warning about the uploads", out)
	}
	s.do("ctl config ls", "jar", "comb")
	s.Until("new01", "ctl info", "Error: upload: a restored swarm does not upload")
	s.refused("ctl swarm check", "ctl swarm update --backup-login swarm.backup.login")
	if uploads() != before {
		t.Fatalf("the bucket has %d backups after the restore, want %d", uploads(), before)
	}

	s.typed(lost, "### Resume the backups of the swarm")
	s.do("rm swarm.backup")
	if out := s.typed(lost, "### Download the backup", bucket, "~/swarm.key=swarm.key"); !strings.Contains(out, "new01") {
		t.Errorf("the newest backup is not one of new01:\n%s", out)
	}
}
