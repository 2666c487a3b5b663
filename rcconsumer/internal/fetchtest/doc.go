// Package fetchtest has the black-box tests of rcconsumer for Fetch requests and responses, the buffer, pauses, read-ahead and followers.
package fetchtest
