package servicespec

import (
	"fmt"

	"github.com/skep-project/skep/internal/lazy"
)

// stackName matches the names that the services of a stack can begin with.
var stackName = lazy.Regexp(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,62}$`)

// CheckStackName returns an error unless name can be that of a stack.
func CheckStackName(name string) error {
	if !stackName().MatchString(name) {
		return fmt.Errorf("stack name %.100q: want letters, digits, - and _, with a letter or digit at the beginning, and at most 63", name)
	}
	return nil
}
