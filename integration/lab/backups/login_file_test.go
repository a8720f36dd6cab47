//go:build lab

package backups

import (
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
)

func TestALoginFileReplacesOnlyWithCredentialsThatOpenTheRepository(t *testing.T) {
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "")
	s.do("openssl rand -hex 32 >backup.key; sed s/store-secret/wrong/ s3.env >wrong.env; (cat s3.env; echo '# new') >new.env")
	flags := " --key-file backup.key --repository " + s.store.S3 + " db"
	create := "ctl volume backup create --schedule " + distantSchedule() + " --login-file "
	const logins = "ctl secret ls --format '{{.Name}} {{.ID}}' | sed -n /login/p"
	wantLogins := func(after, want string) {
		t.Helper()
		if got := s.do(logins); got != want {
			t.Fatalf("after %s, the logins are %q, want %q", after, got, want)
		}
	}
	s.refused(create + "wrong.env" + flags)
	wantLogins("wrong credentials", "")
	s.do(create+"s3.env"+flags+" 2>&1", "login: db-backup-login\n")
	first := s.do(logins)
	s.do(create + "s3.env" + flags)
	s.refused(create + "wrong.env" + flags)
	s.do("ctl volume backup ls --login-file new.env" + flags)
	wantLogins("the same, wrong and borrowed credentials", first)

	s.do(create + "new.env" + flags)
	if s.do(logins) == first {
		t.Error("other credentials have not replaced the secret")
	}
	wantLogins("other credentials", "db-backup-login "+s.do("ctl secret ls -q -f name=db-backup-login"))
	s.do("ctl service inspect db-backup", `"db-backup-login"`)
	s.do("ctl volume ls --format '{{.Backup}}'", "ago")
	s.wantRestored("db", "drill", "note")
}
