package devices

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"
	"tags.cncf.io/container-device-interface/pkg/parser"
	cdispecs "tags.cncf.io/container-device-interface/specs-go"
)

// newCDI reads the descriptions of CDI devices in dirs; none means the standard directories.
func newCDI(dirs []string) (*cdi.Cache, error) {
	cdi.SetSpecValidator(validator{})
	options := []cdi.Option{cdi.WithAutoRefresh(false)}
	if len(dirs) > 0 {
		options = append(options, cdi.WithSpecDirs(dirs...))
	}
	cache, err := cdi.NewCache(options...)
	if err != nil {
		return nil, fmt.Errorf("read the descriptions of CDI devices: %w", err)
	}
	return cache, nil
}

// validator refuses the files for which the library would panic, for example one with a mount that is
// null. The library calls it before it checks a file, and then ignores only that file.
type validator struct{}

// Validate does the checks of the library that can panic.
func (validator) Validate(file *cdispecs.Spec) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("invalid description of CDI devices: %v", cause)
		}
	}()
	vendor, class := parser.ParseQualifier(file.Kind)
	err = errors.Join(parser.ValidateVendorName(vendor), parser.ValidateClassName(class), validateEdits(&file.ContainerEdits))
	for _, d := range file.Devices {
		err = errors.Join(err, validateEdits(&d.ContainerEdits))
	}
	return err
}

func validateEdits(e *cdispecs.ContainerEdits) error {
	return (&cdi.ContainerEdits{ContainerEdits: e}).Validate()
}

// listCDI returns the names of the offered CDI devices.
func (o *Offers) listCDI() []string {
	if o.cdi == nil {
		return nil
	}
	_ = o.cdi.Refresh() // an invalid file hides only its own devices
	return slices.DeleteFunc(o.cdi.ListDevices(), func(name string) bool {
		return !slices.ContainsFunc(o.patterns, func(pattern string) bool {
			matches, _ := path.Match(pattern, name)
			return matches
		})
	})
}

// withCDI applies the descriptions of CDI devices.
func (o *Offers) withCDI(names []string) oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		if _, err := o.cdi.InjectDevices(s, names...); err != nil {
			return fmt.Errorf("CDI devices %s: %w", strings.Join(names, ", "), err)
		}
		return nil
	}
}
