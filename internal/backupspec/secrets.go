package backupspec

import (
	"path"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// SecretAt returns the secret that a template has at a path, or nil.
func SecretAt(t *modelv1.TaskTemplate, target string) *modelv1.FileReference {
	for _, f := range t.GetSecrets() {
		if f.GetTarget() == target {
			return f
		}
	}
	return nil
}

// NewKeyCommand returns the command that gives a job a new key. The key of a repository cannot change, so the command also names a
// new location. The job changes only after the new key and the new credentials have opened the repository there.
func NewKeyCommand(job string, t *modelv1.TaskTemplate) string {
	login, volume := "", "VOLUME"
	if SecretAt(t, LoginFile) != nil {
		login = " --login-file FILE"
	}
	for _, m := range t.GetContainer().GetMounts() {
		if path.Dir(m.GetTarget()) == DataDir {
			volume = m.GetSource()
			break
		}
	}
	return "ctl volume backup create --name " + strings.TrimSuffix(job, JobSuffix) + " --repository NEW_LOCATION" + login + " --key-file NEW_KEY " + volume
}
