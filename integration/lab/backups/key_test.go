//go:build lab

package backups

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
)

func TestTheKeyFileOpensItsRepositoryWhateverItsSecretHas(t *testing.T) {
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "")
	s.do("openssl rand -hex 32 >backup.key; openssl rand -hex 32 >new.key")
	flags := " --login-file s3.env --key-file backup.key --repository " + s.store.S3 + " db"
	create := "ctl volume backup create --schedule " + distantSchedule()
	s.do(create + flags)
	secret := strings.TrimSpace(s.do("ctl secret ls --format '{{.Name}}' | grep backup-key"))
	s.refused("ctl secret rotate "+secret+" new.key", "is the key of volume backups",
		"ctl volume backup create --name db --repository NEW_LOCATION --login-file FILE --key-file NEW_KEY db")

	// Version 0.4 has accepted that rotation, which leaves a job whose secret has the right name and other data.
	s.do("ctl service update -d --secret-rm " + secret + " db-backup && ctl secret rm " + secret + " && ctl secret create " + secret + " new.key")
	s.do("ctl service update -d --secret-add source=" + secret + ",target=/run/secrets/password db-backup")
	s.refused("ctl volume backup ls db", "wrong key", "--key-file")
	s.do("ctl volume backup ls" + flags)
	s.do(create + " --force" + flags)
	s.wantRestored("db", "repaired", "note")

	s.do("ctl volume backup create --name db --repository " + s.store.S3 + "/new --login-file s3.env --key-file new.key db")
	s.wantRestored("db", "new", "note")
	s.do("ctl volume restore --to dev01 --as old" + flags)
}
