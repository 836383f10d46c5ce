// Package mailgen provides what DSNs and notices have in common. Text builds wrapped paragraphs from a message
// catalog, Part is an encoded MIME part, and Target and AddRecipients address the message.
package mailgen

import "bsmtpd/internal/i18n"

// Locale is the language of generated mail.
type Locale string

// The supported languages.
const (
	English Locale = "en"
	Dutch   Locale = "nl"
)

// Valid reports whether l is a supported language.
func (l Locale) Valid() bool { return l == English || l == Dutch }

// Catalogs parses the message catalog of each language.
func Catalogs(english, dutch string) map[Locale]i18n.Catalog {
	return map[Locale]i18n.Catalog{English: i18n.Parse(english), Dutch: i18n.Parse(dutch)}
}
