// Package mail is shared by all folders, but srs below it is not.
package mail

import _ "example.com/fixture/internal/i18n" // want not in the package's importLimits

type Time int64
