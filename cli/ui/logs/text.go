package logs

import "github.com/skep-project/skep/internal/lazy"

var errorWords = lazy.Regexp(`(?i)\b(error|fatal|panic)\b`)

// IsError reports whether a line contains one of the words error, fatal and panic.
func (l Line) IsError() bool { return errorWords().MatchString(l.Text) }
