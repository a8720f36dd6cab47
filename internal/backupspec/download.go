package backupspec

import "github.com/skep-project/skep/internal/lazy"

// DownloadInfix follows the name of a repository in that of the job of a restore, and the name of a volume in that of its download.
// Hexadecimal digits end both names. Version 0.3.0 used all letters there.
const DownloadInfix = "_restore-"

var downloadSuffix = lazy.Regexp(DownloadInfix + `[0-9a-z]{12,}$`)

// IsDownload reports whether a volume has the name of a download. Only the restore knows whether such a volume is complete.
func IsDownload(volume string) bool { return downloadSuffix().MatchString(volume) }
