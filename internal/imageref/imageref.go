// Package imageref splits image references and shortens them for display, in the same way for ctl and the managers.
//
// It does not validate them. Package servicespec does that.
package imageref

import (
	"path"
	"strings"

	"github.com/distribution/reference"
)

// Short returns the short form of an image reference, without the default registry. It
// omits the digest unless digest is set or the image has no tag.
//
// It does not parse the reference, because that takes a tenth of the time of a list of services.
func Short(image string, digest bool) string {
	name, sum, hasDigest := strings.Cut(image, "@")
	name = strings.TrimPrefix(strings.TrimPrefix(name, "index.docker.io/"), "docker.io/")
	if strings.Count(name, "/") == 1 {
		name = strings.TrimPrefix(name, "library/")
	}
	if hasTag := strings.Contains(path.Base(name), ":"); hasDigest && (digest || !hasTag) {
		return name + "@" + sum
	}
	return name
}

// Repository splits an image reference into its short repository name and its tag.
// Without a tag it returns "<none>", as Docker does.
func Repository(image string) (repository, tag string) {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image, "<none>"
	}
	if tagged, ok := named.(reference.Tagged); ok {
		return reference.FamiliarName(named), tagged.Tag()
	}
	return reference.FamiliarName(named), "<none>"
}

// Registry returns the registry that an image reference is pulled from, and "docker.io" for a
// short reference. It returns "" for an invalid reference, which the managers will
// refuse.
func Registry(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return reference.Domain(named)
}
