// Package browser tests the web page of "ctl ui" in Chromium. Its Go test serves the swarms of cli/ui/uitest with the
// handlers of the product, and runs the scripts in this directory against them. "make browser" installs what they need,
// and leaves a picture of each page in bin/screens. TestLogin runs "ctl login" with a real daemon and a real OpenID provider.
package browser
