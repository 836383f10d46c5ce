// Package cli provides what all commands share. App holds the streams and global flags, creates the API client,
// prompts the user and maps errors to exit codes. List prints sequences of items.
package cli
