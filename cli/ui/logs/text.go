package logs

import "regexp"

var errorWords = regexp.MustCompile(`(?i)\b(error|fatal|panic)\b`)

// IsError reports whether a line contains one of the words error, fatal and panic.
func (l Line) IsError() bool { return errorWords.MatchString(l.Text) }
