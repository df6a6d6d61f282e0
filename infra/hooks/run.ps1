# `run.ps1 NAME` runs infra/hooks/NAME.py in the project folder, with the Python version that .python-version names.
param([string]$Name)
$ErrorActionPreference = 'Stop'
Set-Location (Join-Path $PSScriptRoot '../..')
$version = (Get-Content .python-version -First 1).Trim().Split('.')[0..1] -join '.'
$probe = "import sys; sys.exit('%d.%d' % sys.version_info[:2] != '$version')"
$venv = if ($env:VIRTUAL_ENV) { $env:VIRTUAL_ENV } else { '.venv' }
$candidates = "$venv/Scripts/python.exe", '.venv/Scripts/python.exe', "python$version", 'py', 'python', 'python3'
if ($env:PYTHON) { $candidates = @($env:PYTHON) }
foreach ($python in $candidates) {
  $options = @(if ($python -eq 'py') { "-$version" })
  try { & $python @options -c $probe *> $null } catch { continue }
  if ($LASTEXITCODE -eq 0) {
    & $python @options "infra/hooks/$Name.py"
    exit $LASTEXITCODE
  }
}
[Console]::Error.WriteLine("Python $version, which .python-version asks for, was not found. Install it, or set PYTHON to its path.")
exit 1
