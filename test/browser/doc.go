// Package browser tests the portal in a real browser. It runs the built program with a day of sample mail ("bsmtpd
// demo --keep") and drives Debian's Chromium, with and without JavaScript, at desktop and phone widths. If a
// required tool is missing, the test is skipped with a message that names it.
//
// A fixture is the server under test. A browserTab or an httpSession is a user of its portal.
//
//	make screens    writes a screenshot of every page to .cache/screens
package browser
