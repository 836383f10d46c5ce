// Package output formats results for terminals and CSV files. Table writes rows, Sheet writes name-value pairs, and
// Meter shows progress. Sanitize removes control characters from untrusted text.
package output
