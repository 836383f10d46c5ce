// Package root assembles the command tree and runs a command line. It also provides what applies to the whole tree:
// help, suggestions, shell completion and manual pages.
package root
