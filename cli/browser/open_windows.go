package browser

import (
	"context"

	"golang.org/x/sys/windows"
)

// Open passes a link to the user's default browser.
func Open(_ context.Context, link string) error {
	text, err := windows.UTF16PtrFromString(link)
	if err != nil {
		return err
	}
	return windows.ShellExecute(0, nil, text, nil, nil, windows.SW_SHOWNORMAL)
}
