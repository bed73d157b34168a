# build.sh defines tree, which has the files, and the macros that begin with holdfast_.
%global _build_id_links none
%global __os_install_post %{nil}
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm

Name: holdfast
Version: %{holdfast_version}
Release: 1
Summary: Distributed POSIX filesystem on any object store
License: Apache-2.0
URL: %{holdfast_url}
AutoReqProv: no
Requires: glibc >= %{holdfast_glibc}, fuse3, ca-certificates, shadow-utils, procps-ng, util-linux
Recommends: logrotate

%description
One shared directory on many machines. The data of files lives in an object
store; names and attributes live in three metadata nodes (metad), which this
package has, too. See /usr/share/doc/holdfast/docs/operate/install.md.

%install
cp -a %{tree}/. %{buildroot}

%pre
%include %{_topdir}/preinst

# The first argument is the number of installed versions afterwards.
%post
if [ "$1" -gt 1 ]; then set -- configure earlier; else set -- configure ""; fi
%include %{_topdir}/postinst

%triggerin -- plocate, mlocate
/usr/share/holdfast/updatedb.sh add || true

%preun
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
%include %{_topdir}/prerm

%postun
set -- remove
%include %{_topdir}/postrm

%files
%config(noreplace) /etc/logrotate.d/holdfast
%config(noreplace) /etc/needrestart/conf.d/holdfast.conf
/usr/bin/*
/usr/sbin/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/vendor-completions/*
/usr/share/man/man1/*
/usr/share/doc/holdfast
/usr/share/holdfast
