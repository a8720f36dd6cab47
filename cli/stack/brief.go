package stack

import (
	"errors"
	"fmt"
	"strings"
)

const (
	// maxErrors limits the errors of one kind that a command prints about stack files. It prints the number of the others.
	maxErrors = 100
	// maxErrorBytes limits the text of one error. A longer one loses its middle, which is a quoted value.
	maxErrorBytes = 4000
)

// brief returns the errors that err joins, within the limits.
func brief(err error) error {
	var all []error
	var add func(err error)
	add = func(err error) {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			for _, one := range joined.Unwrap() {
				add(one)
			}
		} else if err != nil {
			all = append(all, shorten(err))
		}
	}
	if add(err); len(all) > maxErrors {
		all = append(all[:maxErrors], moreErrors(len(all)))
	}
	return errors.Join(all...)
}

// moreErrors returns the error that stands for those beyond the limit.
func moreErrors(count int) error { return fmt.Errorf("%d more errors", count-maxErrors) }

// shorten returns err, or an error with the beginning and the end of its text if that is too long.
func shorten(err error) error {
	text := err.Error()
	if len(text) <= maxErrorBytes {
		return err
	}
	const kept = 300
	return errors.New(strings.ToValidUTF8(text[:kept]+"…"+text[len(text)-kept:], ""))
}
