package backupspec

import (
	"path"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DownloadInfix and an id follow the name of a repository in that of the job of a restore, and the name of a volume in that of its download.
const DownloadInfix = "_restore-"

// Downloads returns the volumes that the job of a restore fills, by the names that they will get. It omits the mounts that an
// operator has added. Other templates have none.
func Downloads(t *modelv1.TaskTemplate) map[string]string {
	if TaskOf(t).Action != Restore {
		return nil
	}
	downloads := make(map[string]string)
	for _, m := range t.GetContainer().GetMounts() {
		if end := strings.LastIndex(m.GetSource(), DownloadInfix); end > 0 && path.Dir(m.GetTarget()) == DataDir {
			downloads[m.GetSource()[:end]] = m.GetSource()
		}
	}
	return downloads
}
