package faults

import (
	"slices"
	"strings"
)

// joinedErrors are several errors in one request. Their kind and hint are those of the first.
type joinedErrors []error

// Join returns all errors as one, so that the user can correct them together. It omits those that are nil.
func Join(errs ...error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	switch len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	}
	return joinedErrors(errs)
}

// Error returns the text of all errors in one line.
func (j joinedErrors) Error() string {
	var all []string
	for _, err := range j {
		all = append(all, err.Error())
	}
	return strings.Join(all, "; ")
}

func (j joinedErrors) Unwrap() []error { return j }
