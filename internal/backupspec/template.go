package backupspec

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// volumeTarget matches no placeholder, which could become any path.
var volumeTarget = lazy.Regexp(`^` + DataDir + `/\w[\w.-]*$`)

// CheckTemplate returns an error if a template with [Image] could run anything but a [Task]. Trusted images exempt the image.
func CheckTemplate(t *modelv1.TaskTemplate) error {
	c := t.GetContainer()
	switch {
	case len(c.GetCommand()) > 0:
		return errors.New("it takes no entrypoint")
	case len(c.GetHealth().GetTest()) > 0 && c.GetHealth().GetTest()[0] != "NONE":
		return errors.New("it takes no health command")
	case len(c.GetDevices()) > 0 || t.GetIdentity() != nil:
		return errors.New("it takes no device and no identity")
	}
	for _, m := range c.GetMounts() {
		if m.GetTarget() != TempDir && !volumeTarget().MatchString(m.GetTarget()) {
			return fmt.Errorf("mount at %.100q: want %s/NAME or %s", m.GetTarget(), DataDir, TempDir)
		}
	}
	for _, file := range slices.Concat(t.GetSecrets(), t.GetConfigs()) {
		if target := file.GetTarget(); target != PasswordFile && target != LoginFile && path.Dir(target) != CertificateDir {
			return fmt.Errorf("secret or config at %.100q: want %s, %s or %s/NAME", target, PasswordFile, LoginFile, CertificateDir)
		}
	}
	_, err := ParseTask(c.GetArgs())
	return err
}

// CheckSaved returns an error unless a template with [Save] has a snapshot at each place in [DataDir], and at no other.
func CheckSaved(t *modelv1.TaskTemplate) error {
	if TaskOf(t).Action != Save {
		return nil
	}
	for _, m := range t.GetContainer().GetMounts() {
		switch saved := m.GetTarget() != TempDir; {
		case saved && !volumespec.IsSnapshot(m):
			return fmt.Errorf("mount at %.100q: without volume-snapshot, the backup can have live files or an empty volume", m.GetTarget())
		case !saved && volumespec.IsSnapshot(m):
			return fmt.Errorf("mount at %s: the backup has only the snapshots in %s", TempDir, DataDir)
		}
	}
	return nil
}
