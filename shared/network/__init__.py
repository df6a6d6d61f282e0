"""Creates the aiohttp sessions, which every HTTP client and async credential must use."""
