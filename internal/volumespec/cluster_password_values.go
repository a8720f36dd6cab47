package volumespec

import (
	"slices"
	"strings"
)

// PasswordsIn returns the values that [VisibleCluster] hides in mount options, options and contexts. A driver can repeat them
// in any syntax.
func PasswordsIn(mountOptions []string, options ...map[string]string) (found []string) {
	texts := slices.Clone(mountOptions)
	for _, values := range options {
		for key, value := range values {
			if texts = append(texts, value); passwordKey().MatchString(key) {
				found = append(found, value)
			}
		}
	}
	for _, text := range texts {
		for _, match := range mountPassword().FindAllStringSubmatch(text, -1) {
			found = append(found, strings.TrimPrefix(match[0], match[1]))
		}
		for _, match := range urlPassword().FindAllStringSubmatch(text, -1) {
			found = append(found, strings.TrimSuffix(strings.TrimPrefix(match[0], match[1]), "@"))
		}
	}
	return found
}
