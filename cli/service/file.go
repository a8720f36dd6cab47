package service

import (
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Docker shows the targets of secrets and configs without these directories.
const (
	secretDir = "/run/secrets/"
	configDir = "/"
)

type secretReference struct {
	File                 fileTarget
	SecretID, SecretName string
}

type configReference struct {
	File                 fileTarget
	ConfigID, ConfigName string
}

type fileTarget struct {
	Name string
	UID  string
	GID  string
	Mode uint32
}

func newFileTarget(r *modelv1.FileReference, dir string) fileTarget {
	name := r.GetTarget()
	if short := strings.TrimPrefix(name, dir); !strings.Contains(short, "/") {
		name = short
	}
	return fileTarget{name, strconv.FormatUint(uint64(r.GetUid()), 10), strconv.FormatUint(uint64(r.GetGid()), 10), r.GetMode()}
}

// prettyFiles writes the targets and names of secrets or configs.
func prettyFiles(d *formatter.Details, all []*modelv1.FileReference) {
	for _, r := range all {
		d.Field("Target", r.GetTarget())
		d.Field(" Source", r.GetName())
	}
}
