package faketest

import controlv1 "github.com/skep-project/skep/proto/skep/control/v1"

// onePage returns one item of a list and what the next page comes after, nil if none does,
// so that a command that reads only the first page is found out. A request without a page
// gets the whole list.
func onePage[T any](page *controlv1.Page, all []T) (items []T, next []byte) {
	if page == nil {
		return all, nil
	}
	at := 0
	if after := page.GetAfter(); len(after) > 0 {
		at = int(after[0])
	}
	if at+1 >= len(all) {
		return all[min(at, len(all)):], nil
	}
	return all[at : at+1], []byte{byte(at + 1)}
}
