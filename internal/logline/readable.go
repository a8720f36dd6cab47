package logline

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/skep-project/skep/internal/lazy"
)

// colours matches the sequences with which programs colour their output.
var colours = lazy.Regexp("\x1b\\[[0-9;]*[A-Za-z]")

// Readable returns a line as valid UTF-8 without colour codes. Of a JSON object with a message, it returns the message
// and then key=value for each other field.
func Readable(line []byte) string {
	text := strings.TrimRight(strings.ToValidUTF8(string(line), "\uFFFD"), "\r")
	if strings.Contains(text, "\x1b") {
		text = colours().ReplaceAllString(text, "")
	}
	var fields map[string]json.RawMessage
	if !strings.HasPrefix(text, "{") || json.Unmarshal([]byte(text), &fields) != nil {
		return text
	}
	for _, key := range []string{"msg", "message"} {
		var message string
		if json.Unmarshal(fields[key], &message) == nil && message != "" {
			delete(fields, key)
			return strings.ReplaceAll(message, "\n", `\n`) + pairs(fields)
		}
	}
	return text
}

// differsIfReadable reports whether Readable can change the words of a line.
func differsIfReadable(line []byte) bool {
	return bytes.HasPrefix(line, []byte("{")) || bytes.IndexByte(line, '\x1b') >= 0 || !utf8.Valid(line)
}

// pairs formats fields as " key=value", sorted. A string without spaces loses its quotes.
func pairs(fields map[string]json.RawMessage) string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		value := string(fields[key])
		if text := ""; strings.HasPrefix(value, `"`) && json.Unmarshal(fields[key], &text) == nil {
			if value = strconv.Quote(text); text != "" && !strings.ContainsAny(value, ` \`) {
				value = text
			}
		}
		b.WriteString(" " + strings.ReplaceAll(key, "\n", `\n`) + "=" + value)
	}
	return b.String()
}
