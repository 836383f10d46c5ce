// Package sendmail implements the sendmail and mailq interfaces, which the program provides when it is invoked under
// one of those names.
package sendmail
