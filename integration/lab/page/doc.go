// Package page tests "ctl ui" on lab hosts: what an open tab shows while managers lose their power.
package page
