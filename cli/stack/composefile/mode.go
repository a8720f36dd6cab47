package composefile

import (
	"fmt"
	"strconv"

	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
)

// octalDigits matches a decimal number that is meant as an octal mode, such as 440 or 1777. Decimal numbers for common modes
// have other digits: 0440 is 288.
var octalDigits = lazy.Regexp(`^1?[04-7]{3}$`)

// modeWarnings returns a warning for each mode of a secret, config or tmpfs without the leading 0 of an octal number. As in
// Docker, the mode 440 is 0670.
func (f *File) modeWarnings() (warnings []string) {
	for _, d := range f.documents {
		check := func(path string, v *yaml.Node) {
			mode, line := child(v, "mode", maxMerges)
			if mode == nil || mode.ShortTag() != "!!int" || !octalDigits().MatchString(mode.Value) {
				return
			}
			n, _ := strconv.Atoi(mode.Value)
			warnings = append(warnings, fmt.Sprintf("%s: %s.mode: %d is a decimal number, the mode %#o; write 0%d for the octal one", Place{File: d.file, Line: line}, path, n, n, n))
		}
		d.visitItems("secrets", check)
		d.visitItems("configs", check)
		d.visitItems("volumes", func(path string, v *yaml.Node) {
			if tmpfs, _ := child(v, "tmpfs", maxMerges); tmpfs != nil {
				check(path+".tmpfs", tmpfs)
			}
		})
	}
	return warnings
}
