// Package library stands for a third-party module.
package library
