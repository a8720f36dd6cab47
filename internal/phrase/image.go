package phrase

import (
	"fmt"
	"strings"
)

const (
	imageWord    = "image "
	registryWord = ": registry "
	noSuch       = "no such "
	refuses      = " refuses "
	hasItBut     = " has it, but "
)

// NamesImage reports whether the error of a rejected task mentions an image, as all errors of a pull do.
func NamesImage(text string) bool { return strings.Contains(text, imageWord) }

// RegistryErrorf returns the error of a pull that has failed at the registry. The formatted text begins with the registry.
func RegistryErrorf(image, format string, args ...any) error {
	return fmt.Errorf("%s%w", imageWord+image+registryWord, fmt.Errorf(format, args...))
}

// IsRegistryError reports whether text is from [RegistryErrorf], [MissingImage], [RefusedPull] or [UnusableImage].
func IsRegistryError(text string) bool { return strings.Contains(text, registryWord) }

// MissingImage returns the error for a registry that does not have an image.
func MissingImage(image, registry string) error {
	return fmt.Errorf(noSuch+"%w", RegistryErrorf(image, "%s does not have it", registry))
}

// IsMissingImage reports whether text is from [MissingImage].
func IsMissingImage(text string) bool { return strings.HasPrefix(text, noSuch+imageWord) }

// RefusedPull returns the error for a registry that refuses a login, or a pull without one.
func RefusedPull(image, registry, detail string) error {
	return RegistryErrorf(image, "%s"+refuses+"%s", registry, detail)
}

// IsRefusedPull reports whether text is from [RefusedPull].
func IsRefusedPull(text string) bool { return IsRegistryError(text) && strings.Contains(text, refuses) }

// UnusableImage returns the error for an image that a registry has, but cannot deliver to this node. It wraps cause.
func UnusableImage(image, registry string, cause error) error {
	return RegistryErrorf(image, "%s"+hasItBut+"%w", registry, cause)
}

// IsUnusableImage reports whether text is from [UnusableImage].
func IsUnusableImage(text string) bool { return strings.Contains(text, hasItBut) }

const updateLogin = `"ctl service update --with-registry-auth SERVICE"`

// RegistryLoginHint returns the hint how a service gets credentials for a registry.
func RegistryLoginHint(registry string) string {
	return fmt.Sprintf(`log in with "docker login %s", then %s`, registry, updateLogin)
}

// WithoutService adapts a [RegistryLoginHint] in text to a command about an image that no service has yet.
func WithoutService(text string) string {
	return strings.ReplaceAll(text, updateLogin, "repeat the command with --with-registry-auth")
}
